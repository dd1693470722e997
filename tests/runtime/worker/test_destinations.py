"""Which addresses a webhook may use. These tests only judge text, and open no socket."""

import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.worker.destinations import Destinations, PrivateAddressError

PUBLIC = ["8.8.8.8", "172.32.0.1", "2606:4700::1", "::ffff:8.8.8.8", "64:ff9b::8.8.8.8"]
PRIVATE_IPV4 = [
    *("0.0.0.0", "10.0.0.1", "100.100.100.200", "127.0.0.2", "168.63.129.16", "169.254.169.254"),
    *("172.31.0.1", "192.0.0.192", "192.168.0.1", "198.18.0.1", "224.0.0.1", "255.255.255.255"),
]
PRIVATE_IPV6 = [
    *("::", "::1", "::10.0.0.1", "::ffff:0:10.0.0.1", "64:ff9b:1::1", "2001::1", "2002:a00:1::"),
    *("fd00:ec2::254", "fe80::1%eth0", "fec0::1", "ff0e::1"),
]


def test_only_public_addresses_are_used_by_default():
    embedded = [prefix + each for prefix in ("::ffff:", "64:ff9b::") for each in PRIVATE_IPV4]
    addresses = [*PRIVATE_IPV4, *PRIVATE_IPV6, *embedded, *PUBLIC]

    assert Destinations().among("hooks.test", addresses) == PUBLIC


def test_an_allowed_network_opens_nothing_else():
    inside = ["10.0.5.1", "::ffff:10.0.5.1", "fd00::1"]
    destinations = Destinations(["10.0.5.0/24", "fd00::1"])

    assert destinations.among("hooks.test", ["10.0.6.1", "fd00::2", "::1", *inside]) == inside


def test_an_allowed_name_opens_no_other_name_and_the_refusal_hides_the_address():
    destinations = Destinations(["billing.test"])

    assert destinations.among("billing.test", ["10.0.0.1"]) == ["10.0.0.1"]
    with pytest.raises(PrivateAddressError, match=r"--webhook-allow a\.billing\.test$") as raised:
        destinations.among("a.billing.test", ["10.0.0.1"])
    assert "10.0.0.1" not in str(raised.value)


@pytest.mark.parametrize("text", ["http://a.test", "a.test:80", "*.test", "10.0.0", "10.0.5.1/2"])
def test_a_value_that_would_not_mean_what_it_says_is_refused(text):
    with pytest.raises(OperatorError, match="--webhook-allow takes"):
        Destinations([text])


@pytest.mark.parametrize("host", ["billing", "billing.", "billing.internal", "Printer.LOCAL."])
def test_behind_a_proxy_a_private_name_is_refused_without_a_lookup(host):
    Destinations().check_for_proxy("hooks.test", [])
    Destinations(["10.0.5.0/24"]).check_for_proxy(host, ["10.0.5.1"])
    with pytest.raises(PrivateAddressError, match="--webhook-allow"):
        Destinations().check_for_proxy(host, [])
