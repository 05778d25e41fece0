"""The check of `hypercache doctor` for nodes that expect scheduled backups."""

from collections.abc import Iterator, Sequence

from cluster.management.diagnosis.findings import Finding, judged
from cluster.management.diagnosis.node_answers import NodeAnswers, age_text


def check_backups(nodes: Sequence[NodeAnswers]) -> Iterator[Finding]:
    """Compare the age of the last backup with `--backup-max-age`; a restarted node forgets it."""
    if limit_s := max(each.metric("backup_max_age_seconds") for each in nodes):
        last_s = max(each.metric("backup_timestamp_seconds") for each in nodes)
        now_s = max(each.status["wall_ms"] for each in nodes) / 1000
        age_s = now_s - last_s if last_s else max(each.uptime_s for each in nodes)
        seen = f"no backup has finished in the last {age_text(age_s)}"
        yield judged(
            "backups are recent",
            seen if age_s > limit_s else "",
            "read the log of the backup job (docs/alerts/HyperCacheBackupMissing.md)",
            f"one is expected within {age_text(limit_s - age_s)}",
            headline="A backup is overdue",
            passed="No backup is overdue",
            is_warning=True,
        )
