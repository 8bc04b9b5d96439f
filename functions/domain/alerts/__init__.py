"""The texts of alerts, and how urgent each is."""
