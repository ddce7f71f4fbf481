"""Requests to the control API of a test cluster."""

import contextlib
import http.client
import json
from collections.abc import Mapping
from urllib.parse import urlsplit

# Makes pytest show a failure at the test's line, not in this module.
__tracebackhide__ = True

TIMEOUT_SECONDS = 90
_ERROR_CHARS_MAX = 4000


class HighwaterError(Exception):
    """An operation on a test cluster failed."""


class RefusedError(HighwaterError):
    """The cluster rejected a request. Older releases also reject commands and fields that were added later."""


def call(url: str, command: str, fields: Mapping[str, object] | None, timeout: float = TIMEOUT_SECONDS) -> str:
    """Sends POST with the fields, or GET if they are None."""
    parts = urlsplit(url)
    # urllib would send the request through the proxy in HTTP_PROXY.
    connection = http.client.HTTPConnection(parts.netloc, timeout=timeout)
    try:
        if fields is None:
            connection.request("GET", f"{parts.path}/{command}")
        else:
            connection.request("POST", f"{parts.path}/{command}", json.dumps(fields).encode())
        response = connection.getresponse()
        text = response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        raise HighwaterError(f"{command}: the cluster does not respond: {error}") from None
    finally:
        connection.close()
    if response.status != http.client.OK:
        raise RefusedError(text.strip())
    return text


def call_with_error(url: str, command: str, fields: Mapping[str, object], error: str | None) -> str:
    """Adds a test's error to the request. Releases up to 0.1.5 get it without the fields that they reject."""
    if error:
        # The cluster's JSON parser rejects unpaired surrogates.
        fields = {**fields, "error": error[:_ERROR_CHARS_MAX].encode(errors="replace").decode()}
    older_fields = {name: value for name, value in fields.items() if name not in ("error", "skipped")}
    if older_fields != fields:
        with contextlib.suppress(RefusedError):
            return call(url, command, fields)
    return call(url, command, older_fields)
