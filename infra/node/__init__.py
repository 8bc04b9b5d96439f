"""The programs of each machine. They are the same on EC2 and in the local cluster.

They use only the standard library of Python 3.9 or newer. So a machine needs only its image to
boot.

The files in this folder are named by documents, units or run-books, which must fit every image. So
they cannot move.
"""
