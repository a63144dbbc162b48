"""The rows of the suite `wide`, and what they need."""
