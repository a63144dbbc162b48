"""Each module measures and prints one section of the results."""
