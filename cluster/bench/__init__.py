"""The benchmark: `python -m cluster.bench`, or `hypercache bench`.

`main` parses the options, measures and prints the results. Each kind of measurement has a module in
`measurements`, whose docstring explains it:

| module | options |
|---|---|
| `contest`, `memory` | none of these, `--memory`: the product next to the bare stack |
| `kpi`, `kpi_latency` | `kpi`: the key figures of the project |
| `atomic`, `throughput` | `--atomic`: level LINEARIZABLE next to QUORUM |
| `elastic` | `--elastic`: a ring that changes |
| `resilience` | `--resilience`: a cluster with injected faults |
| `option_costs` | `--tls`, `--compression`: a cluster with the option next to one without |

The folder `growth` has `--growth`: the cost of a key by the number of nodes. The folder
`overload` has `--overload`: a cluster beyond its capacity, and a client beside others that flood.

They share the load generators (`load`), the nodes and their counters (`nodes`), the stack that the
product is compared with (`bare`), and figures with their bounds (`findings`, `results`, `report`).
"""

from cluster.unix import require_unix

require_unix("the benchmark")
