"""Drills on clusters that plain kubeadm has made."""
