import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.TreeSet;
import java.util.jar.JarFile;
import org.apache.kafka.common.utils.Exit;

/**
 * Runs Apache Kafka's command line tools one after another in one process: a JVM start costs a second each.
 * A command is {"do": "run", "tool": CLASS, "arguments": [...], "input": STDIN}, its answer has the exit code and what was printed.
 * With "only_stdout": true, that lacks standard error.
 * {"do": "list"} is answered with the names of all classes that are tools.
 */
public class Tools {
    static final ObjectMapper JSON = new ObjectMapper();

    static class Exited extends RuntimeException {
        final int status;

        Exited(int status) {
            super("exit " + status, null, false, false);
            this.status = status;
        }
    }

    /** The status of the first exit: some tools catch what is thrown here and exit again. */
    static Integer exited;

    static void exit(int status) {
        if (exited == null) {
            exited = status;
        }
        throw new Exited(status);
    }

    public static void main(String[] ignored) throws Exception {
        PrintStream out = System.out;
        // Threads of a tool may print after its end.
        System.setOut(System.err);
        Exit.setExitProcedure((status, message) -> exit(status));
        Exit.setHaltProcedure((status, message) -> exit(status));
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            JsonNode command = JSON.readTree(line);
            boolean lists = command.get("do").asText().equals("list");
            out.println(JSON.writeValueAsString(lists ? JSON.valueToTree(tools()) : run(command)));
        }
        System.exit(0);
    }

    /** The classes with a main method that Kafka's scripts start. */
    static TreeSet<String> tools() throws Exception {
        TreeSet<String> tools = new TreeSet<>();
        for (Class<?> of : List.of(org.apache.kafka.tools.TopicCommand.class, kafka.admin.ConfigCommand.class)) {
            try (JarFile jar = new JarFile(of.getProtectionDomain().getCodeSource().getLocation().getPath())) {
                for (String file : jar.stream().map(entry -> entry.getName()).filter(name -> name.endsWith(".class")).toList()) {
                    String name = file.substring(0, file.length() - ".class".length()).replace('/', '.');
                    boolean mayBeTool = name.matches("(org\\.apache\\.kafka|kafka)\\.(tools|admin)\\..*") && !name.contains("$");
                    if (mayBeTool && hasMain(name)) {
                        tools.add(name);
                    }
                }
            }
        }
        return tools;
    }

    static boolean hasMain(String name) throws ClassNotFoundException {
        try {
            Class.forName(name, false, Tools.class.getClassLoader()).getMethod("main", String[].class);
            return true;
        } catch (NoSuchMethodException none) {
            return false;
        }
    }

    static ObjectNode run(JsonNode command) throws Exception {
        List<String> arguments = new ArrayList<>();
        command.get("arguments").forEach(a -> arguments.add(a.asText()));
        ByteArrayOutputStream printed = new ByteArrayOutputStream();
        PrintStream print = new PrintStream(printed, true, StandardCharsets.UTF_8);
        PrintStream out = System.out;
        PrintStream err = System.err;
        int status = 0;
        exited = null;
        try {
            System.setOut(print);
            if (!command.path("only_stdout").asBoolean()) {
                System.setErr(print);
            }
            System.setIn(new ByteArrayInputStream(command.path("input").asText().getBytes(StandardCharsets.UTF_8)));
            // Scala's println remembers the stream it first saw.
            scala.Console.withOut(print, () -> invoke(command.get("tool").asText(), arguments));
        } catch (Exited ended) {
            status = ended.status;
        } catch (Throwable error) {
            status = -1;
            error.printStackTrace(print);
        } finally {
            System.setOut(out);
            System.setErr(err);
        }
        status = exited == null ? status : exited;
        return JSON.createObjectNode().put("status", status).put("printed", printed.toString(StandardCharsets.UTF_8));
    }

    static Object invoke(String tool, List<String> arguments) {
        try {
            return Class.forName(tool).getMethod("main", String[].class)
                .invoke(null, (Object) arguments.toArray(new String[0]));
        } catch (InvocationTargetException error) {
            Throwable cause = error.getCause();
            while (cause != null && !(cause instanceof Exited) && cause.getCause() != null) {
                cause = cause.getCause();
            }
            throw cause instanceof RuntimeException known ? known : new RuntimeException(cause);
        } catch (ReflectiveOperationException error) {
            throw new IllegalArgumentException(error);
        }
    }
}
