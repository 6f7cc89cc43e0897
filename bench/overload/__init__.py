"""Part `overload`: a venue with the default limits, whose members together ask for more than it can do."""
