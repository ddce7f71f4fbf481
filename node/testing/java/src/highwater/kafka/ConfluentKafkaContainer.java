package highwater.kafka;

import com.github.dockerjava.api.DockerClient;
import com.github.dockerjava.api.command.CreateContainerCmd;
import highwater.Cluster;
import highwater.internal.ContainerDelegate;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.testcontainers.containers.Network;
import org.testcontainers.containers.output.OutputFrame;
import org.testcontainers.containers.wait.strategy.WaitStrategy;
import org.testcontainers.images.builder.Transferable;
import org.testcontainers.lifecycle.Startable;
import org.testcontainers.lifecycle.TestDescription;
import org.testcontainers.lifecycle.TestLifecycleAware;
import org.testcontainers.utility.DockerImageName;
import org.testcontainers.utility.MountableFile;

/** Replaces {@code org.testcontainers.kafka.ConfluentKafkaContainer}: a test cluster, without Docker. */
public class ConfluentKafkaContainer extends org.testcontainers.kafka.ConfluentKafkaContainer
        implements TestLifecycleAware {
    /** The base class refuses other images. */
    private static final DockerImageName IMAGE = DockerImageName.parse("confluentinc/cp-kafka");

    @SuppressWarnings("this-escape") // The delegate reads only what the base class has initialized.
    private final ContainerDelegate delegate = new ContainerDelegate(this);
    private final String image;

    public ConfluentKafkaContainer(String image) {
        this(DockerImageName.parse(image));
    }

    public ConfluentKafkaContainer(DockerImageName image) {
        super(IMAGE);
        this.image = image.asCanonicalNameString();
    }

    /** Returns the underlying cluster, which injects faults and records the timeline. */
    public Cluster getCluster() {
        return delegate.cluster();
    }

    /** Returns the addresses for the test's own clients, which faults do not hit. */
    public String getFaultFreeBootstrapServers() {
        return getCluster().faultFreeBootstrap();
    }

    /** Adds flags of {@code highwater test}, such as {@code --nodes=3} or {@code --tls}. */
    public ConfluentKafkaContainer withFlags(String... flags) {
        delegate.addFlags(flags);
        return this;
    }

    @Override
    public void start() {
        delegate.start();
    }

    @Override
    public void stop() {
        delegate.stop();
    }

    @Override
    public boolean isRunning() {
        return delegate.isRunning();
    }

    @Override
    public boolean isCreated() {
        return delegate.isRunning();
    }

    @Override
    public String getHost() {
        return "127.0.0.1";
    }

    @Override
    public Integer getMappedPort(int port) {
        return delegate.mappedPort(port);
    }

    @Override
    public String getDockerImageName() {
        return image;
    }

    @Override
    public DockerClient getDockerClient() {
        throw ContainerDelegate.noDocker();
    }

    @Override
    public void beforeTest(TestDescription test) {
        // TestMarks already notifies the cluster of every test.
    }

    @Override
    public void afterTest(TestDescription test, Optional<Throwable> failure) {
        delegate.afterTest(test, failure);
    }

    @Override
    public ConfluentKafkaContainer withCopyFileToContainer(MountableFile file, String path) {
        throw ContainerDelegate.noFiles();
    }

    @Override
    public ConfluentKafkaContainer withCopyToContainer(Transferable file, String path) {
        throw ContainerDelegate.noFiles();
    }

    @Override
    public ConfluentKafkaContainer withListener(String listener) {
        throw ContainerDelegate.noListener();
    }

    @Override
    public ConfluentKafkaContainer withListener(String listener, Supplier<String> advertised) {
        throw ContainerDelegate.noListener();
    }

    // These overrides only narrow the return type, so that a chain of calls can be assigned to this class.

    @Override
    public ConfluentKafkaContainer withEnv(String key, String value) {
        return (ConfluentKafkaContainer) super.withEnv(key, value);
    }

    @Override
    public ConfluentKafkaContainer withEnv(Map<String, String> env) {
        return (ConfluentKafkaContainer) super.withEnv(env);
    }

    @Override
    public ConfluentKafkaContainer withReuse(boolean reusable) {
        return (ConfluentKafkaContainer) super.withReuse(reusable);
    }

    @Override
    public ConfluentKafkaContainer withExposedPorts(Integer... ports) {
        return (ConfluentKafkaContainer) super.withExposedPorts(ports);
    }

    @Override
    public ConfluentKafkaContainer withStartupTimeout(Duration timeout) {
        return (ConfluentKafkaContainer) super.withStartupTimeout(timeout);
    }

    @Override
    public ConfluentKafkaContainer withStartupAttempts(int attempts) {
        return (ConfluentKafkaContainer) super.withStartupAttempts(attempts);
    }

    @Override
    public ConfluentKafkaContainer waitingFor(WaitStrategy strategy) {
        return (ConfluentKafkaContainer) super.waitingFor(strategy);
    }

    @Override
    public ConfluentKafkaContainer withNetwork(Network network) {
        return (ConfluentKafkaContainer) super.withNetwork(network);
    }

    @Override
    public ConfluentKafkaContainer withNetworkAliases(String... aliases) {
        return (ConfluentKafkaContainer) super.withNetworkAliases(aliases);
    }

    @Override
    public ConfluentKafkaContainer withLabel(String key, String value) {
        return (ConfluentKafkaContainer) super.withLabel(key, value);
    }

    @Override
    public ConfluentKafkaContainer withLogConsumer(Consumer<OutputFrame> consumer) {
        return (ConfluentKafkaContainer) super.withLogConsumer(consumer);
    }

    @Override
    public ConfluentKafkaContainer withCreateContainerCmdModifier(Consumer<CreateContainerCmd> modifier) {
        return (ConfluentKafkaContainer) super.withCreateContainerCmdModifier(modifier);
    }

    @Override
    public ConfluentKafkaContainer dependsOn(Startable... startables) {
        return (ConfluentKafkaContainer) super.dependsOn(startables);
    }
}
