"""How costs grow from a usual size N to 10 N."""
