"""The objects of AWS and Kubernetes, as Regrow reads them."""
