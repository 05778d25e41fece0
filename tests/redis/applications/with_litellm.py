"""LiteLLM: two proxies share a cache of answers, and rate limits that scripts count."""

from tests.kit.ports import free_port
from tests.redis.applications.application import Application, JobFailed, Visitor

LIMIT = 10


class LiteLLM(Application):
    name = "litellm"
    requirements = ("litellm[proxy]==1.108.22",)

    def settings(self):
        return {
            "REDIS_HOST": "127.0.0.1",
            "REDIS_PORT": self.redis_port,
            "REQUESTS_A_MINUTE": LIMIT,
            "LITELLM_MASTER_KEY": "sk-only-for-this-test-on-the-loopback",
            "LITELLM_TELEMETRY_DISABLED": "true",
            # It would download these
            "LITELLM_LOCAL_ANTHROPIC_BETA_HEADERS": "true",
            "LITELLM_LOCAL_AUTOROUTER_PRESETS": "true",
            "LITELLM_LOCAL_BLOG_POSTS": "true",
            "LITELLM_LOCAL_MODEL_COST_MAP": "true",
            "LITELLM_LOCAL_POLICY_TEMPLATES": "true",
        }

    def start(self):
        self.ports = (self.port, free_port())
        config = self.files / "config.yaml"
        for port in self.ports:
            self.serve("litellm", "--config", config, "--host", "127.0.0.1", "--port", port)
        for port in self.ports:
            self.wait_for_page("/health/liveliness", port)

    def job(self, number):
        """A new key asks each proxy as often as it may ask both together."""
        key = {"Authorization": f"Bearer sk-customer-{number}"}
        question = {"model": "mock", "messages": [{"role": "user", "content": f"Is {number} odd?"}]}
        answers = [
            Visitor(port, key).ask("/chat/completions", question, also=[429])
            for port in self.ports * LIMIT
        ]
        ids = [each["id"] for each in answers if "choices" in each]
        # LiteLLM reports no errors of Redis to clients: each proxy goes on by itself
        if len(ids) != LIMIT:
            raise JobFailed(f"a limit of {LIMIT} let {len(ids)} requests pass")
        if not set(ids[0::2]) & set(ids[1::2]):
            raise JobFailed("the proxies shared no cached answer")
