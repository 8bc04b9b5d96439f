"""How a machine boots into its role."""
