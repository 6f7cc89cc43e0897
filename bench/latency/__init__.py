"""Part `latency`: this tree, another commit and QuickFIX under the same load (docs/performance.md)."""
