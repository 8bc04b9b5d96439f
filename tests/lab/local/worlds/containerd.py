"""A stand-in for containerd that only opens its socket."""

CONTAINERD = """#!/usr/local/bin/python3
import os, signal, socket
os.makedirs("/run/containerd")
server = socket.socket(socket.AF_UNIX)
server.bind("/run/containerd/containerd.sock")
server.listen()
signal.pause()
"""
