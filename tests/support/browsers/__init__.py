"""Real browsers, driven headless."""
