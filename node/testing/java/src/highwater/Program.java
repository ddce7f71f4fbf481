package highwater;

import java.io.IOException;
import java.io.InputStream;
import java.net.JarURLConnection;
import java.net.URL;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.PosixFilePermissions;

/** Finds the program: in HIGHWATER_BIN, else in this jar, else on the PATH. */
final class Program {
    private Program() {}

    static synchronized String path() throws IOException {
        String configured = System.getenv("HIGHWATER_BIN");
        if (configured != null && !configured.isEmpty()) {
            return configured;
        }
        String machine = System.getProperty("os.arch").replace("amd64", "x86_64");
        URL bundled = Program.class.getResource("program-" + System.getProperty("os.name") + "-" + machine);
        return bundled == null || !bundled.getProtocol().equals("jar") ? "highwater" : unpack(bundled).toString();
    }

    /** Extracts the binary into Maven's build directory, so that {@code mvn clean} removes it after a killed test. */
    private static Path unpack(URL bundled) throws IOException {
        long checksum = ((JarURLConnection) bundled.openConnection()).getJarEntry().getCrc();
        Path program = Path.of("target", "highwater-" + Long.toHexString(checksum), "highwater").toAbsolutePath();
        if (!Files.isExecutable(program)) {
            // Several JVMs may do this at once.
            Path temporary = Files.createTempFile(Files.createDirectories(program.getParent()), "temporary", "");
            try (InputStream bytes = bundled.openStream()) {
                Files.copy(bytes, temporary, StandardCopyOption.REPLACE_EXISTING);
            }
            Files.setPosixFilePermissions(temporary, PosixFilePermissions.fromString("rwxr-xr-x"));
            Files.move(temporary, program, StandardCopyOption.ATOMIC_MOVE);
        }
        return program;
    }
}
