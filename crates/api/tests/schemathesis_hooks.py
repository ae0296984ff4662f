"""Keeps the run from limiting its own rate by a quota: a 429 tells nothing of an operation."""

import schemathesis

PLENTY = 1_000_000


@schemathesis.hook
def before_call(context, case, kwargs):
    spec = case.body.get("spec") if isinstance(case.body, dict) else None
    rate = spec.get("requests") if isinstance(spec, dict) else None
    if type(rate) is int and 0 < rate < PLENTY:
        spec["requests"] = PLENTY
