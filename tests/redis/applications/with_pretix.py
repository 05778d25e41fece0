"""pretix: cache and sessions by django-redis, and carts by Celery."""

import re

from tests.redis.applications.application import Application, JobFailed, Visitor, wait_for

SHOP = "/club/concert/"
PRICE = 23


class Pretix(Application):
    name = "pretix"
    requirements = ("pretix==2026.8.0", "gunicorn")

    def settings(self):
        return {
            "PRETIX_PRETIX_URL": f"http://127.0.0.1:{self.port}",
            "PRETIX_PRETIX_DATADIR": self.folder,
            "PRETIX_REDIS_LOCATION": f"{self.redis}/0",
            "PRETIX_REDIS_SESSIONS": "true",
            "PRETIX_CELERY_BACKEND": f"{self.redis}/1",
            "PRETIX_CELERY_BROKER": f"{self.redis}/2",
            "DJANGO_SETTINGS_MODULE": "pretix.settings",
        }

    def prepare(self):
        self.run("python", "-m", "pretix", "migrate")
        self.run("python", "-c", f"import django; django.setup(); import shop; shop.add({PRICE})")

    def start(self):
        self.serve("gunicorn", "pretix.wsgi", "--preload", "--bind", f"127.0.0.1:{self.port}")
        self.serve("celery", "-A", "pretix.celery_app", "worker", "-c", 1, "-l", "info")
        self.wait_for_output(" ready.")
        self.wait_for_page(SHOP)

    def job(self, number):
        """A new customer puts tickets into a cart, and sees their total."""
        tickets = 2 + number % 3
        customer = Visitor(self.port)
        token = re.search(r'name="csrfmiddlewaretoken" value="(\w+)"', customer.ask(SHOP))[1]
        form = {"csrfmiddlewaretoken": token, "item_1": tickets, "ajax": 1}
        task = customer.ask(f"{SHOP}cart/add", form=form)

        def is_cart_ready():
            if not task["ready"]:
                task.update(customer.ask(task["check_url"]))
            return task["ready"]

        wait_for(is_cart_ready)
        if not task["success"]:
            raise JobFailed(task["message"])
        assert f"€{tickets * PRICE}.00" in customer.ask(SHOP), "the cart has another total"
