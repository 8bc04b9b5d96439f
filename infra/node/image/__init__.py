"""What an image must have, and how a stock machine gets it."""
