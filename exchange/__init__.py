"""The exchange core: records, streams, decoders and trading rules. Independent of FIX."""
