package pgidempotency;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.locks.LockSupport;

/**
 * Keeps trying to close keys while PostgreSQL is away. All requests share one thread, which exists
 * only while there is work, so an outage does not pile up threads.
 */
final class Background {
  private static final Duration PATIENCE = Duration.ofMinutes(1);
  private static final int MAX_JOBS = 10_000;
  private static final long FIRST_PAUSE_MILLISECONDS = 50;
  private static final long LONGEST_PAUSE_MILLISECONDS = 1000;

  private record Job(Store.Call<Boolean> call, Runnable giveUp, long start) {}

  private final Queue<Job> jobs = new ArrayDeque<>();
  private Thread worker;

  /**
   * Repeats the call until it returns true. After a minute without success, runs giveUp. That
   * minute starts again whenever PostgreSQL is only busy.
   */
  void keepTrying(Store.Call<Boolean> call, Runnable giveUp) {
    add(new Job(call, giveUp, System.nanoTime()));
  }

  /** Waits for the jobs, and gives up on those that are left after a minute. */
  void finish() {
    Thread running;
    synchronized (this) {
      running = worker;
    }
    try {
      if (running != null) {
        running.join(PATIENCE.toMillis());
      }
    } catch (InterruptedException interruption) {
      Thread.currentThread().interrupt();
    }
    takeAll().forEach(job -> job.giveUp().run());
  }

  private void add(Job job) {
    if (System.nanoTime() - job.start() > PATIENCE.toNanos() || !enqueue(job)) {
      job.giveUp().run();
    }
  }

  private synchronized boolean enqueue(Job job) {
    if (jobs.size() == MAX_JOBS) {
      return false;
    }
    jobs.add(job);
    if (worker == null) {
      worker = new Thread(this::work, "pg-idempotency");
      worker.setDaemon(true);
      worker.start();
    }
    return true;
  }

  private synchronized Job takeOrRetire() {
    if (jobs.isEmpty()) {
      worker = null;
    }
    return jobs.poll();
  }

  private synchronized List<Job> takeAll() {
    var all = new ArrayList<>(jobs);
    jobs.clear();
    return all;
  }

  private void work() {
    long pause = FIRST_PAUSE_MILLISECONDS;
    for (Job job = takeOrRetire(); job != null; job = takeOrRetire()) {
      if (runOrPutBack(job)) {
        pause = FIRST_PAUSE_MILLISECONDS;
      } else {
        LockSupport.parkNanos(Duration.ofMillis(pause).toNanos());
        pause = Math.min(2 * pause, LONGEST_PAUSE_MILLISECONDS);
      }
    }
  }

  /** Returns whether the job is done. */
  private boolean runOrPutBack(Job job) {
    try {
      if (job.call().run()) {
        return true;
      }
      add(job);
    } catch (Failure failure) { // the request has logged its first failure
      add(failure.isBusy() ? new Job(job.call(), job.giveUp(), System.nanoTime()) : job);
    }
    return false;
  }
}
