// Finds the partitions in which a group has unread records, but keeps the same committed offset.

/** Consumers commit every 5 seconds by default. */
export const STILL_AFTER_MS = 12_000;

/** @param {string} group @param {PartitionLag} of */
function keyOf(group, { topic, partition }) {
  return `${topic} ${partition} ${group}`;
}

/**
 * The broker tells how long a partition has stood still before the view was opened. From then on the view counts, because it sees when
 * records arrive. The broker has only their timestamps.
 */
export class Standstills {
  /** Since when each partition has stood still, if it has unread records. @type {Map<string, { committed: number | null, since?: number }>} */
  #seen = new Map();
  #now = 0;

  /** @param {GroupLag[]} lags */
  note(lags) {
    const [now, earlier] = [Date.now(), this.#seen];
    [this.#now, this.#seen] = [now, new Map()];
    for (const { group, partitions } of lags) {
      for (const partition of partitions) {
        const { committed, lag, has_read_all, still_ms = 0 } = partition;
        const before = earlier.get(keyOf(group, partition));
        const since = !before ? now - still_ms : before.committed === committed ? (before.since ?? now) : now;
        if (lag !== null) this.#seen.set(keyOf(group, partition), lag > 0 && !has_read_all ? { committed, since } : { committed });
      }
    }
  }

  /** For how many milliseconds; 0 if it moves. @param {string} group @param {PartitionLag} partition */
  of(group, partition) {
    const ms = this.#now - (this.#seen.get(keyOf(group, partition))?.since ?? this.#now);
    return ms >= STILL_AFTER_MS ? ms : 0;
  }
}
