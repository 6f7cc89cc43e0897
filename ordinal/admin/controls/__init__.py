"""Kill switches, halts and the suspension of credit budgets."""
