"""The app's connection to its node."""
