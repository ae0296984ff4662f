"""Teaches the fuzzer the API's text formats, and keeps its requests meaningful."""

import schemathesis
from hypothesis import strategies

HIGH_RATE = 1_000_000
INEXACT_FLOAT = 9e15

ADDRESSES = strategies.ip_addresses().map(str)
BLOCKS = strategies.sampled_from(["10.77.0.0/24", "192.0.2.7", "0.0.0.0/0", "fd00:77::/64"])
MACS = strategies.from_regex(r"[0-9a-f][26ae](:[0-9a-f]{2}){5}", fullmatch=True)
SIZES = strategies.from_regex(r"[1-9][0-9]{0,3}[KMG]iB", fullmatch=True)
SPANS = strategies.from_regex(r"[1-9][0-9]{0,3}[smhdw]", fullmatch=True)

schemathesis.openapi.format("ip", ADDRESSES)
schemathesis.openapi.format("cidr", BLOCKS)
schemathesis.openapi.format("mac", MACS)
schemathesis.openapi.format("novacron-duration", SPANS)
schemathesis.openapi.format("novacron-size", SIZES)


@schemathesis.hook
def before_call(context, case, kwargs):
    raise_request_quota(case)
    replace_relative_times(case)
    replace_inexact_floats(case.body)


def raise_request_quota(case):
    """The fuzzer must not throttle itself: a 429 does not test an operation."""
    spec = case.body.get("spec") if isinstance(case.body, dict) else None
    for name in ("requests", "requests_per_second"):
        rate = spec.get(name) if isinstance(spec, dict) else None
        if type(rate) is int and 0 < rate < HIGH_RATE:
            spec[name] = HIGH_RATE


def replace_relative_times(case):
    """The fuzzer treats a number as an invalid time; the server reads it as seconds before now."""
    for name in ("since", "until"):
        value = (case.query or {}).get(name)
        if str(value).strip().removeprefix("-").isdigit():
            case.query[name] = "not a time"


def replace_inexact_floats(value):
    """The server takes 3.0 for an integer, but not a float that may have been rounded."""
    if isinstance(value, (dict, list)):
        for key in value if isinstance(value, dict) else range(len(value)):
            item = value[key]
            if type(item) is float and item.is_integer() and abs(item) >= INEXACT_FLOAT:
                value[key] = int(item)
            replace_inexact_floats(item)
