// Keeps a queue's enqueues in the order of their calls while an asynchronous schema checks one of them.

/** @internal */
export class Turns {
  /** Each resolves when all of its queue's waiting jobs have been passed on, and never rejects. */
  readonly #lines = new Map<string, Promise<void>>();

  /** Calls `pass` after `validation`, and after it has been called for the queue's earlier jobs. If nothing waits, that is at once. */
  take<T>(queue: string, validation: Promise<unknown> | undefined, pass: () => T): T | Promise<Awaited<T>> {
    const earlier = this.#lines.get(queue);
    if (!validation && !earlier) return pass();
    // The wrapper keeps the next job from waiting until this one is durable.
    const passed = Promise.allSettled([earlier, validation]).then(() => validation).then(() => ({ outcome: pass() }));
    const leave = (): void => void (this.#lines.get(queue) === line && this.#lines.delete(queue));
    const line: Promise<void> = passed.then(leave, leave);
    this.#lines.set(queue, line);
    return passed.then(({ outcome }) => outcome) as Promise<Awaited<T>>;
  }

  /** Resolves when the jobs that wait now have been passed on. */
  async settled(): Promise<void> {
    await Promise.all(this.#lines.values());
  }
}
