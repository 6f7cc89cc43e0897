"""Prints digests of each decoder's output and final state. The decoder law tests run it as a subprocess."""

import sys
from hashlib import sha256

from tests.kit.decoders import encode_snapshot
from tests.laws.programs import CASES, apply_all, small_pages


def main(seeds: int) -> None:
    """Print one line per decoder and seed."""
    for case in CASES:
        for seed in range(seeds):
            decoder = case.make()
            digest = sha256()
            for outputs in apply_all(decoder, case.inputs(seed, 600)):
                for output in outputs:
                    digest.update(repr(output).encode())
            digest.update(encode_snapshot(decoder.snapshot()))
            print(case.name, seed, digest.hexdigest())


if __name__ == "__main__":
    with small_pages():
        main(int(sys.argv[1]))
