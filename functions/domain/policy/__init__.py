"""What the operator has chosen for repairs, drains and renewals, and their limits."""
