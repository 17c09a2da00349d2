import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.lang.classfile.ClassFile;
import java.lang.classfile.ClassHierarchyResolver;
import java.lang.classfile.ClassModel;
import java.lang.classfile.ClassTransform;
import java.lang.classfile.CodeTransform;
import java.lang.classfile.constantpool.MemberRefEntry;
import java.lang.classfile.constantpool.PoolEntry;
import java.lang.classfile.instruction.InvokeInstruction;
import java.lang.constant.ClassDesc;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;
import java.util.Arrays;

/**
 * Runs the main class that its first argument names, with each call of {@code System.exit} replaced
 * by Kafka's {@code Exit.exit}. A program can intercept the latter, but not the former, which the
 * tools that use argparse4j call.
 */
public final class ExitRedirector extends URLClassLoader {
    private static final ClassDesc EXIT = ClassDesc.of("org.apache.kafka.common.utils.internals.Exit");

    private static final CodeTransform REDIRECT = (code, element) -> {
        if (element instanceof InvokeInstruction call && isSystemExit(call.method())) {
            code.invokestatic(EXIT, "exit", call.typeSymbol());
        } else {
            code.with(element);
        }
    };

    static {
        registerAsParallelCapable();
    }

    private final ClassFile classFiles = ClassFile.of(
            ClassFile.ClassHierarchyResolverOption.of(ClassHierarchyResolver.ofResourceParsing(this)));

    private ExitRedirector() throws IOException {
        super(new URL[0], getPlatformClassLoader());
        for (String entry : System.getProperty("java.class.path").split(File.pathSeparator)) {
            addURL(Path.of(entry).toUri().toURL());
        }
    }

    public static void main(String[] args) throws Exception {
        ClassLoader loader = new ExitRedirector();
        Thread.currentThread().setContextClassLoader(loader);
        String[] rest = Arrays.copyOfRange(args, 1, args.length);
        loader.loadClass(args[0]).getMethod("main", String[].class).invoke(null, (Object) rest);
    }

    @Override
    protected Class<?> findClass(String name) throws ClassNotFoundException {
        try (InputStream file = getResourceAsStream(name.replace('.', '/') + ".class")) {
            if (file == null) throw new ClassNotFoundException(name);
            ClassModel model = classFiles.parse(file.readAllBytes());
            for (PoolEntry entry : model.constantPool()) {
                if (isSystemExit(entry)) {
                    byte[] bytes = classFiles.transformClass(
                            model, ClassTransform.transformingMethodBodies(REDIRECT));
                    return defineClass(name, bytes, 0, bytes.length);
                }
            }
        } catch (IOException error) {
            throw new ClassNotFoundException(name, error);
        }
        return super.findClass(name);
    }

    private static boolean isSystemExit(PoolEntry entry) {
        return entry instanceof MemberRefEntry member
                && member.owner().name().equalsString("java/lang/System")
                && member.name().equalsString("exit");
    }
}
