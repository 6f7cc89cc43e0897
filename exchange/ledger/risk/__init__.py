"""The risk decoder, which divides funds among the credit budgets of the symbol partitions."""
