"""Records of the clearing partition: its inputs, and the transactions that the transactor derives from them."""
