"""What workloads need of a created cluster: options, roles for pods, and ECR."""
