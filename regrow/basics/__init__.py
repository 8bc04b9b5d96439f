"""What all of the command needs: its version, progress, plans, and files that people type."""
