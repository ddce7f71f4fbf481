"""Requests to the admin port of a test cluster."""

from __future__ import annotations

import http.client
import json
from collections.abc import Mapping
from urllib.parse import urlsplit

_PATIENCE_SECONDS = 90


class HighwaterError(Exception):
    """The cluster did not do what the test asked for."""


class RefusedError(HighwaterError):
    """The cluster answered with a mistake. An older program does so for a command that it does not know."""


def ask(url: str, command: str, fields: Mapping[str, object] | None, timeout: float = _PATIENCE_SECONDS) -> str:
    """Sends POST with the fields, or GET if they are None."""
    parts = urlsplit(url)
    # Not urllib, which would send this to a proxy of the environment.
    connection = http.client.HTTPConnection(parts.netloc, timeout=timeout)
    try:
        if fields is None:
            connection.request("GET", f"{parts.path}/{command}")
        else:
            connection.request("POST", f"{parts.path}/{command}", json.dumps(fields).encode())
        answer = connection.getresponse()
        text = answer.read().decode()
    except (OSError, http.client.HTTPException) as error:
        raise HighwaterError(f"{command}: the cluster does not answer: {error}") from None
    finally:
        connection.close()
    if answer.status != http.client.OK:
        raise RefusedError(text.strip())
    return text
