// Compares two lists of lines, with Myers's algorithm.

// The memory is quadratic in this. Beyond it, everything between the first and last change counts as replaced.
const EDITS_MAX = 2000;
const CONTEXT_LINES = 3;

/** Rows of `{ before, after }`, the line's indexes. An added line has no `before`, a removed one no `after`. */
export function diff(before, after) {
  const rows = [];
  let [x, y] = [0, 0];
  const common = commonLines(before, after) ?? commonEnds(before, after);
  for (const [nextX, nextY] of [...common, [before.length, after.length]]) {
    while (x < nextX) rows.push({ before: x++ });
    while (y < nextY) rows.push({ after: y++ });
    if (x < before.length) rows.push({ before: x++, after: y++ });
  }
  return rows;
}

export function isChange(row) {
  return row.before == null || row.after == null;
}

/** Replaces each long run of rows that are far from any change with `{ folded }`, their number. */
export function fold(rows) {
  const result = [];
  let run = [];
  const endRun = () => {
    result.push(...(run.length > CONTEXT_LINES ? [{ folded: run.length }] : run));
    run = [];
  };
  for (const [index, row] of rows.entries()) {
    const isNear = rows.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1).some(isChange);
    if (isNear) endRun();
    (isNear ? result : run).push(row);
  }
  endRun();
  return result;
}

// Keeps the path that reaches furthest on each diagonal. A path is a list of runs of equal lines, last first.
function commonLines(before, after) {
  const paths = new Map();
  for (let edits = 0; edits <= EDITS_MAX; edits++) {
    for (let diagonal = -edits; diagonal <= edits; diagonal += 2) {
      const [left, above] = [paths.get(diagonal - 1), paths.get(diagonal + 1)];
      const isRemoval = left && (!above || left.end >= above.end);
      const start = isRemoval ? left.end + 1 : (above?.end ?? 0);
      let end = start;
      while (end < before.length && before[end] === after[end - diagonal]) end++;
      const path = { start, end, diagonal, previous: isRemoval ? left : above };
      if (end >= before.length && end - diagonal >= after.length) return indexPairs(path);
      paths.set(diagonal, path);
    }
  }
  return null;
}

function indexPairs(path) {
  const pairs = [];
  for (let run = path; run; run = run.previous) {
    for (let x = run.end - 1; x >= run.start; x--) pairs.push([x, x - run.diagonal]);
  }
  return pairs.reverse();
}

function commonEnds(before, after) {
  const length = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < length && before[head] === after[head]) head++;
  while (head + tail < length && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const [end, previous] = [before.length, { start: 0, end: head, diagonal: 0 }];
  return indexPairs({ start: end - tail, end, diagonal: end - after.length, previous });
}
