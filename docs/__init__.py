"""The documentation. It is a package so that its generators can import each other."""
