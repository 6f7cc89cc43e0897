"""Branch coverage and mutation testing of the code that decides orders, positions and money (decision 144)."""
