"""What the suites share: processes, clients and tables."""
