"""The facts about one machine, and what they mean."""
