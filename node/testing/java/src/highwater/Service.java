package highwater;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** A service under test, which faults may kill between two of its requests. {@link Cluster#service} starts one. */
public final class Service implements AutoCloseable {
    private static final List<String> BOOTSTRAP_VARIABLES = List.of(
            "HIGHWATER_BOOTSTRAP", "KAFKA_BOOTSTRAP_SERVERS", "SPRING_KAFKA_BOOTSTRAP_SERVERS", "KAFKA_BROKERS");

    private static final long RESTART_PAUSE_MS = 500;
    private static final long GRACE_MS = 2000;
    /** A shell gives these exit codes if it cannot run or find a program. Another start would not help. */
    private static final List<Integer> CANNOT_START_CODES = List.of(126, 127);
    /**
     * Forks a watchdog in the process group, then execs the service. The watchdog kills the group when its input
     * ends, which also happens after {@code kill -9} of the test.
     */
    private static final String WATCHDOG_SCRIPT = "exec 3<&0 </dev/null\n"
            + "( (trap '' TERM; read _ <&3; kill -9 0) >/dev/null 2>&1 & )\n"
            + "exec \"$@\" 3<&-";

    private final Control control;
    private final String name;
    private final Map<String, Object> id;
    private final String bootstrap;
    private final ProcessBuilder builder;
    private final CompletableFuture<Void> stopRequested = new CompletableFuture<>();
    /** Completes with null after exit code 0, and otherwise with the reason for the failure. */
    private final CompletableFuture<String> end = new CompletableFuture<>();
    /** Completes when the cluster requests a kill. The supervisor completes the inner future after the kill. */
    private volatile CompletableFuture<CompletableFuture<Void>> killRequested = new CompletableFuture<>();

    private volatile int starts;

    Service(Control control, List<String> command, Map<String, String> inherited, Map<String, String> env) {
        this.control = control;
        this.name = "service `" + String.join(" ", command) + "`";
        // setsid gives the service its own process group, which Java cannot do.
        List<String> arguments = new ArrayList<>(List.of("setsid", "/bin/sh", "-c", WATCHDOG_SCRIPT, "service"));
        arguments.addAll(command);
        this.builder = new ProcessBuilder(arguments).redirectErrorStream(true);
        checkProgram(command, env.getOrDefault("PATH", builder.environment().getOrDefault("PATH", "")));
        Map<String, Object> response = Json.read(control.post("service", Map.of()));
        this.id = Map.of("id", response.get("id"));
        this.bootstrap = (String) response.get("bootstrap");
        builder.environment().putAll(inherited);
        BOOTSTRAP_VARIABLES.forEach(variable -> builder.environment().put(variable, bootstrap));
        env.forEach((variable, template) -> builder.environment().put(variable, expandTemplate(template)));
        Process first = start();
        inBackground(() -> supervise(first));
        inBackground(this::pollKillRequests);
    }

    /** The addresses by which the cluster identifies the service's requests. Other clients must not use them. */
    public String bootstrap() {
        return bootstrap;
    }

    /** How often the process has been started. */
    public int starts() {
        return starts;
    }

    /** Waits until the service has done its work and exits with code 0. */
    public void await(Duration timeout) throws InterruptedException {
        String failure;
        try {
            failure = end.get(timeout.toMillis(), MILLISECONDS);
        } catch (TimeoutException | ExecutionException error) {
            failure = "has not exited with code 0 within " + timeout.toMillis() + " ms";
        }
        if (failure != null) {
            throw new IllegalStateException("The " + name + " " + failure);
        }
    }

    /** Ends the service and its children: with SIGTERM, and after two seconds with SIGKILL. */
    @Override
    public void close() {
        stopRequested.complete(null);
        end.join();
    }

    private Process start() {
        try {
            Process process = builder.start();
            starts++;
            // Not inherited: Maven's test runner communicates with its JVM over the standard output.
            inBackground(() -> forwardOutput(process.getInputStream()));
            return process;
        } catch (IOException error) {
            throw new UncheckedIOException("The " + name + " cannot be started", error);
        }
    }

    /** Only this thread starts and ends processes. */
    private void supervise(Process first) {
        String failure = "was stopped";
        try {
            Process process = first;
            while (awaitExit(process)) {
                process = start();
            }
            if (!stopRequested.isDone()) {
                failure = process.exitValue() == 0 ? null : "cannot be started (exit code " + process.exitValue() + ")";
            }
        } catch (UncheckedIOException error) {
            failure = "cannot be started: " + error.getCause().getMessage();
        } finally {
            if (stopRequested.complete(null) && failure != null) {
                log(failure);
            }
            notifyCluster("service-end");
            end.complete(failure);
        }
    }

    /** Waits until the process exits or must be stopped. Returns whether to restart it. */
    private boolean awaitExit(Process process) {
        CompletableFuture.anyOf(stopRequested, killRequested, process.onExit()).join();
        if (stopRequested.isDone()) {
            List<ProcessHandle> processTree = processTree(process);
            processTree.forEach(ProcessHandle::destroy);
            process.onExit().completeOnTimeout(process, GRACE_MS, MILLISECONDS).join();
            processTree.forEach(ProcessHandle::destroyForcibly);
            kill(process);
            return false;
        }
        kill(process);
        if (killRequested.isDone()) {
            CompletableFuture<Void> killCompleted = killRequested.join();
            killRequested = new CompletableFuture<>();
            log("was killed by a fault, and starts again");
            notifyCluster("service-died");
            killCompleted.complete(null);
            return true;
        }
        int code = process.exitValue();
        if (code == 0 || CANNOT_START_CODES.contains(code)) {
            return false;
        }
        log("exited with code " + code + ", and starts again in " + RESTART_PAUSE_MS + " ms");
        notifyCluster("service-died");
        stopRequested.copy().completeOnTimeout(null, RESTART_PAUSE_MS, MILLISECONDS).join();
        return !stopRequested.isDone();
    }

    /** Forwards the cluster's kill requests to the supervisor thread. */
    private void pollKillRequests() {
        try {
            while (!stopRequested.isDone()) {
                if (Boolean.TRUE.equals(Json.read(control.post("service-wait", id)).get("kill"))) {
                    CompletableFuture<Void> killCompleted = new CompletableFuture<>();
                    killRequested.complete(killCompleted);
                    // The cluster repeats the kill request until it receives `service-died`.
                    CompletableFuture.anyOf(killCompleted, stopRequested).join();
                }
            }
        } catch (IllegalStateException | UncheckedIOException error) {
            if (!stopRequested.isDone()) {
                log("can no longer be killed by faults: " + error.getMessage());
            }
        }
    }

    /** Closing the input makes the watchdog kill those children that have lost their parent. */
    private static void kill(Process process) {
        processTree(process).forEach(ProcessHandle::destroyForcibly);
        process.destroyForcibly().onExit().join();
    }

    private static List<ProcessHandle> processTree(Process process) {
        if (!process.isAlive()) {
            return List.of();
        }
        return Stream.concat(Stream.of(process.toHandle()), process.descendants()).collect(Collectors.toList());
    }

    private static void checkProgram(List<String> command, String path) {
        if (command.isEmpty()) {
            throw new IllegalArgumentException("The command of the service is empty");
        }
        String program = command.get(0);
        Stream<File> candidates = program.contains("/")
                ? Stream.of(new File(program))
                : Stream.of(path.split(":")).map(directory -> new File(directory, program));
        if (candidates.noneMatch(File::canExecute)) {
            throw new IllegalArgumentException("The service cannot be started: there is no program " + program);
        }
    }

    private String expandTemplate(String template) {
        String first = bootstrap.split(",")[0];
        int colon = first.lastIndexOf(':');
        String faultFree = builder.environment().getOrDefault("HIGHWATER_FAULT_FREE_BOOTSTRAP", "");
        return template.replace("{bootstrap}", bootstrap)
                .replace("{fault_free_bootstrap}", faultFree)
                .replace("{host}", first.substring(0, colon))
                .replace("{port}", first.substring(colon + 1));
    }

    private void notifyCluster(String command) {
        try {
            control.post(command, id);
        } catch (IllegalStateException | UncheckedIOException error) {
            log("has lost its cluster: " + error.getMessage());
        }
    }

    private void log(String message) {
        System.err.println("highwater: the " + name + " " + message);
    }

    private static void forwardOutput(InputStream output) {
        try (output) {
            output.transferTo(System.err);
        } catch (IOException closed) {
            // Killing a process closes its output.
        }
    }

    private static void inBackground(Runnable work) {
        Thread thread = new Thread(work, "highwater-service");
        thread.setDaemon(true);
        thread.start();
    }
}
