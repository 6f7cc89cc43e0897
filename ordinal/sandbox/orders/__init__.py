"""The state of a sandbox's orders, and the driver that carries out the steps of its rules."""
