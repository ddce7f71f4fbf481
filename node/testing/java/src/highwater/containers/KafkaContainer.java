package highwater.containers;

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

/** Replaces {@code org.testcontainers.containers.KafkaContainer}: a test cluster, without Docker. */
@SuppressWarnings("deprecation")
public class KafkaContainer extends org.testcontainers.containers.KafkaContainer implements TestLifecycleAware {
    /** The base class refuses other images. */
    private static final DockerImageName IMAGE = DockerImageName.parse("confluentinc/cp-kafka");

    @SuppressWarnings("this-escape") // The delegate reads only what the base class has initialized.
    private final ContainerDelegate delegate = new ContainerDelegate(this);
    private final String image;

    public KafkaContainer() {
        this("latest");
    }

    public KafkaContainer(String version) {
        this(IMAGE.withTag(version));
    }

    public KafkaContainer(DockerImageName image) {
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
    public KafkaContainer withFlags(String... flags) {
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
    public KafkaContainer withCopyFileToContainer(MountableFile file, String path) {
        throw ContainerDelegate.noFiles();
    }

    @Override
    public KafkaContainer withCopyToContainer(Transferable file, String path) {
        throw ContainerDelegate.noFiles();
    }

    @Override
    public KafkaContainer withListener(Supplier<String> listener) {
        throw ContainerDelegate.noListener();
    }

    @Override
    public KafkaContainer withClusterId(String id) {
        throw ContainerDelegate.noClusterId();
    }

    @Override
    public KafkaContainer withKraft() {
        return this;
    }

    @Override
    public KafkaContainer withEmbeddedZookeeper() {
        return this;
    }

    @Override
    public KafkaContainer withExternalZookeeper(String address) {
        return this;
    }

    // These overrides only narrow the return type, so that a chain of calls can be assigned to this class.

    @Override
    public KafkaContainer withEnv(String key, String value) {
        return (KafkaContainer) super.withEnv(key, value);
    }

    @Override
    public KafkaContainer withEnv(Map<String, String> env) {
        return (KafkaContainer) super.withEnv(env);
    }

    @Override
    public KafkaContainer withReuse(boolean reusable) {
        return (KafkaContainer) super.withReuse(reusable);
    }

    @Override
    public KafkaContainer withExposedPorts(Integer... ports) {
        return (KafkaContainer) super.withExposedPorts(ports);
    }

    @Override
    public KafkaContainer withStartupTimeout(Duration timeout) {
        return (KafkaContainer) super.withStartupTimeout(timeout);
    }

    @Override
    public KafkaContainer withStartupAttempts(int attempts) {
        return (KafkaContainer) super.withStartupAttempts(attempts);
    }

    @Override
    public KafkaContainer waitingFor(WaitStrategy strategy) {
        return (KafkaContainer) super.waitingFor(strategy);
    }

    @Override
    public KafkaContainer withNetwork(Network network) {
        return (KafkaContainer) super.withNetwork(network);
    }

    @Override
    public KafkaContainer withNetworkAliases(String... aliases) {
        return (KafkaContainer) super.withNetworkAliases(aliases);
    }

    @Override
    public KafkaContainer withLabel(String key, String value) {
        return (KafkaContainer) super.withLabel(key, value);
    }

    @Override
    public KafkaContainer withLogConsumer(Consumer<OutputFrame> consumer) {
        return (KafkaContainer) super.withLogConsumer(consumer);
    }

    @Override
    public KafkaContainer withCreateContainerCmdModifier(Consumer<CreateContainerCmd> modifier) {
        return (KafkaContainer) super.withCreateContainerCmdModifier(modifier);
    }

    @Override
    public KafkaContainer dependsOn(Startable... startables) {
        return (KafkaContainer) super.dependsOn(startables);
    }
}
