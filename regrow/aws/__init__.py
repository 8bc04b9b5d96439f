"""Calls to AWS that several commands share: names, stacks, groups, Run Command and waiting."""
