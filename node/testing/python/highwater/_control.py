"""Requests to the control API of a test cluster."""

from __future__ import annotations

import http.client
import json
from collections.abc import Mapping
from urllib.parse import urlsplit

TIMEOUT_SECONDS = 90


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
