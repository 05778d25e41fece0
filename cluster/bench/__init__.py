"""The benchmark: `python -m cluster.bench`, or `hypercache bench`.

`main` parses the options, runs the measurements and prints the results. Each measurement is
explained in its own module under `measurements`:

| module | option | measures |
|---|---|---|
| `contest`, `memory` | default, `--memory` | the product, compared with the bare stack |
| `kpi`, `kpi_latency` | `kpi` | the project's KPIs |

`overload` (`--overload`) measures a cluster beyond its capacity, and how clients that flood a node
affect a quiet client.

All measurements share the load generators (`load`), the nodes and their counters (`nodes`), the
baseline (`bare`), and the results with their targets (`findings`, `results`, `report`).
"""

from cluster.unix import require_unix

require_unix("the benchmark")
