/* Rows of operations: one a client or a key, each with as many lanes as overlap in it. */

const LANES_MAX = 6;
const ROWS_MAX = 40;

/** [{name, all, placed, lanes}] of the operations that pass the filters. */
function operationRows() {
  const rows = new Map();
  for (const each of chosenOperations()) {
    const keys = view.key ? [view.key] : keysOf(each);
    for (const name of view.rows === "key" ? keys : [each.client]) {
      if (!rows.has(name)) rows.set(name, []);
      rows.get(name).push(each);
    }
  }
  const names = [...rows.keys()].sort(byName);
  return preferred(names, rows).map((name) =>
    ({ name, all: rows.get(name), ...inLanes(rows.get(name).filter(inSight)) }));
}

/** If there are too many rows: those with accused operations, then the first ones. */
function preferred(names, rows) {
  if (names.length <= ROWS_MAX) return names;
  const guilty = (name) => rows.get(name).some((each) => accused.has(each.number));
  const kept = [...names.filter(guilty), ...names.filter((name) => !guilty(name))].slice(0, ROWS_MAX);
  return kept.sort(byName);
}

/** Lanes are only for what is shown: a crowd elsewhere would leave them empty. */
function inSight(operation) {
  const end_s = operation.complete_s === null ? Infinity : operation.complete_s;
  return end_s >= view.from && operation.invoke_s <= view.until;
}

/** Give each operation the first lane that is free at its start; the last lane may overlap. */
function inLanes(list) {
  const free_at = [];
  const placed = list.map((operation) => {
    const end_s = operation.complete_s === null ? Infinity : operation.complete_s;
    let lane = free_at.findIndex((at_s) => at_s <= operation.invoke_s);
    if (lane < 0) lane = Math.min(free_at.length, LANES_MAX - 1);
    free_at[lane] = Math.max(free_at[lane] || 0, end_s);
    return { operation, lane };
  });
  return { placed, lanes: Math.max(1, free_at.length) };
}
