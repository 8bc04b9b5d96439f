"""What drills share: ways to cause faults, workloads, and checks. No module here is a drill."""
