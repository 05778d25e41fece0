"""django-cacheops: queries are cached until a process at another node changes their rows."""

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection
from django.test.utils import CaptureQueriesContext
from given import URL, start

settings.configure(
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "cacheops"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3"}},
    CACHEOPS_REDIS=URL,
    CACHEOPS={"auth.*": {"ops": "all", "timeout": 900}},
)
django.setup()

from cacheops import cached_as, invalidate_model  # noqa: E402
from django.contrib.auth.models import User  # noqa: E402


def hire():
    User.objects.create(username="grace", is_staff=True)


def staff():
    """Their names, and how many queries that took."""
    with CaptureQueriesContext(connection) as queries:
        found = User.objects.filter(is_staff=True).cache(lock=True)
        return sorted(each.username for each in found), len(queries)


def main():
    call_command("migrate")
    User.objects.create(username="ada", is_staff=True)
    assert [staff(), staff()] == [(["ada"], 1), (["ada"], 0)]
    User.objects.create(username="guest")
    assert staff() == (["ada"], 0)

    @cached_as(User)
    def page(number):
        return number, User.objects.nocache().count()

    pages = range(1200)  # one script removes them all
    assert {page(number)[1] for number in pages} == {2}
    assert start(1, "-c", "import with_cacheops; with_cacheops.hire()").wait() == 0
    assert {page(number)[1] for number in pages[::100]} == {3}
    assert [staff(), staff()] == [(["ada", "grace"], 1), (["ada", "grace"], 0)]
    invalidate_model(User)
    assert staff()[1] == 1
