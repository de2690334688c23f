import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;

/** Runs checks and prints one line for each, labeled with `client`. */
class Checks {
    static final AtomicInteger failed = new AtomicInteger();
    static String client;

    interface Check { void run() throws Exception; }

    /** Runs checks that mostly wait, several at a time. */
    static final class ConcurrentChecks {
        private final Map<String, Check> checks = new LinkedHashMap<>();

        void add(String what, Check check) { checks.put(what, check); }

        void run(int atOnce) throws InterruptedException {
            var pool = Executors.newFixedThreadPool(atOnce);
            checks.forEach((what, check) -> pool.execute(() -> check(what, check)));
            pool.shutdown();
            pool.awaitTermination(1, TimeUnit.HOURS);
        }
    }

    static void check(String what, Check check) {
        long started = System.currentTimeMillis();
        String line;
        try {
            check.run();
            line = String.format("ok   %s: %s (%.1f s)", client, what, (System.currentTimeMillis() - started) / 1000.0);
        } catch (Throwable error) {
            failed.incrementAndGet();
            line = String.format("FAIL %s: %s: %s", client, what, describe(error));
        }
        System.out.println(line.replace('\n', ' '));
    }

    /** Describes an error with its cause and its location in the suite. */
    private static String describe(Throwable error) {
        Throwable cause = error instanceof ExecutionException && error.getCause() != null ? error.getCause() : error;
        var lines = Arrays.stream(error.getStackTrace()).filter(frame -> frame.getFileName() != null && frame.getModuleName() == null && !frame.getClassName().contains("."))
            .filter(frame -> !frame.getClassName().equals("Checks")).limit(3).map(frame -> frame.getFileName() + ":" + frame.getLineNumber()).toList();
        return cause + (cause.getCause() == null ? "" : ", for " + cause.getCause()) + " " + lines;
    }

    static void same(Object found, Object wanted, String what) {
        if (Objects.equals(found, wanted)) return;
        String left = String.valueOf(found), right = String.valueOf(wanted);
        throw new AssertionError(what + ": " + left.substring(0, Math.min(400, left.length())) + " for " + right.substring(0, Math.min(400, right.length())));
    }

    interface Found { Object now() throws Exception; }

    /** Polls until the value is as wanted, with a timeout that suits a busy host. */
    static void eventually(Found found, Object wanted, String what) throws Exception {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(90);
        while (true) {
            Object now = found.now();
            if (Objects.equals(now, wanted)) return;
            if (System.nanoTime() > end) same(now, wanted, "after 90 s, " + what);
            Thread.sleep(20);
        }
    }

    /** Expects exactly this exception type, thrown directly or as the cause of a failed future. */
    static void fails(Class<?> wanted, Check check) throws Exception {
        try {
            check.run();
        } catch (AssertionError error) {
            throw error;
        } catch (Throwable error) {
            Throwable cause = error instanceof ExecutionException ? error.getCause() : error;
            if (cause.getClass() != wanted) throw new AssertionError(cause + " for " + wanted.getSimpleName(), error);
            return;
        }
        throw new AssertionError("no " + wanted.getSimpleName());
    }

    static void end() { System.exit(failed.get() == 0 ? 0 : 1); }
}
