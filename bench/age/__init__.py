"""An old venue beside a young one: the generator, and the benchmark."""
