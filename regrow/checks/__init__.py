"""What drills and `regrow trial` share to judge Regrow. It uses no code of the functions."""
