"""The parts of tests/setup."""
