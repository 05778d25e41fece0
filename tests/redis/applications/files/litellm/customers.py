"""Gives each key a rate limit. LiteLLM's own table of keys would need PostgreSQL."""

import os

from litellm.proxy._types import UserAPIKeyAuth


async def authenticate(request, api_key):
    return UserAPIKeyAuth(api_key=api_key, rpm_limit=int(os.environ["REQUESTS_A_MINUTE"]))
