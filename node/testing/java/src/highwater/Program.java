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
        String named = System.getenv("HIGHWATER_BIN");
        if (named != null && !named.isEmpty()) {
            return named;
        }
        String machine = System.getProperty("os.arch").replace("amd64", "x86_64");
        URL carried = Program.class.getResource("program-" + System.getProperty("os.name") + "-" + machine);
        return carried == null || !carried.getProtocol().equals("jar") ? "highwater" : unpack(carried).toString();
    }

    /** Into Maven's build directory: there a killed test leaves nothing that {@code mvn clean} does not remove. */
    private static Path unpack(URL carried) throws IOException {
        long checksum = ((JarURLConnection) carried.openConnection()).getJarEntry().getCrc();
        Path program = Path.of("target", "highwater-" + Long.toHexString(checksum), "highwater").toAbsolutePath();
        if (!Files.isExecutable(program)) {
            // Several JVMs may do this at once.
            Path draft = Files.createTempFile(Files.createDirectories(program.getParent()), "draft", "");
            try (InputStream bytes = carried.openStream()) {
                Files.copy(bytes, draft, StandardCopyOption.REPLACE_EXISTING);
            }
            Files.setPosixFilePermissions(draft, PosixFilePermissions.fromString("rwxr-xr-x"));
            Files.move(draft, program, StandardCopyOption.ATOMIC_MOVE);
        }
        return program;
    }
}
