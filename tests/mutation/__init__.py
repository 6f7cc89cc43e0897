"""Branch coverage and mutation testing of the code that decides orders and money, stores them and reports them.

mutmut only generates the mutants. Its own runner would collect the tests again for each, and select them by function
and not by line.
"""
