"""Record definitions: one self-contained class per record kind."""
