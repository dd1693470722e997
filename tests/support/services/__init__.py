"""Other systems that leftfold talks to, started on loopback."""
