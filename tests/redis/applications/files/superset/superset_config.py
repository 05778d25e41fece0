"""The settings of Superset."""

import os
from urllib.parse import urlsplit

from flask_caching.backends.rediscache import RedisCache

url = os.environ["REDIS_URL"]

SECRET_KEY = "only-for-this-test"
PREVENT_UNSAFE_DB_CONNECTIONS = False  # the sales are in SQLite
CACHE_CONFIG = {"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": f"{url}/1"}
RESULTS_BACKEND = RedisCache(urlsplit(url).hostname, urlsplit(url).port, key_prefix="results")
CELERY_CONFIG = {
    "broker_url": f"{url}/0",
    "result_backend": f"{url}/0",
    "imports": ["superset.sql_lab"],
}
