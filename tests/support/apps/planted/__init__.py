"""Small apps with one bug each, for `simulate` to find."""
