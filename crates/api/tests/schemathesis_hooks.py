"""Stops the fuzzer from throttling itself with a quota: a 429 does not test an operation."""

import schemathesis

HIGH_RATE = 1_000_000


@schemathesis.hook
def before_call(context, case, kwargs):
    spec = case.body.get("spec") if isinstance(case.body, dict) else None
    rate = spec.get("requests") if isinstance(spec, dict) else None
    if type(rate) is int and 0 < rate < HIGH_RATE:
        spec["requests"] = HIGH_RATE
