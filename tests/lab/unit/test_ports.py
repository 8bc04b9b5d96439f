"""Servers that start one after the other get different ports."""

from lab.light.servers import free_ports


def test_no_port_is_given_twice_although_nothing_listens_on_it():
    ports = [port for _ in range(250) for port in free_ports(2)]
    assert len(set(ports)) == 500
