"""The checks that are too long for every change. `.ci/long` runs them from the root of the repository."""
