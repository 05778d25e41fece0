"""Creates an event that sells one kind of ticket."""

from datetime import UTC, datetime

from django_scopes import scopes_disabled
from pretix.base.models import Organizer
from pretix.base.settings import GlobalSettingsObject


@scopes_disabled()
def add(price):
    GlobalSettingsObject().settings.update_check_perform = False
    club = Organizer.objects.create(name="Club", slug="club")
    day = datetime(2099, 1, 1, tzinfo=UTC)
    event = club.events.create(
        name="Concert", slug="concert", currency="EUR", date_from=day, live=True
    )
    ticket = event.items.create(name="Ticket", default_price=price)
    event.quotas.create(name="Hall", size=100_000).items.add(ticket)
