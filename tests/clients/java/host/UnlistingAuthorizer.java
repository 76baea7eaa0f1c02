import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Map;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;

/**
 * An authorizer that throws instead of listing its ACLs, as OPA's does, while the file named by {@code unlisting.file} exists.
 * Each failure appends a byte to that file.
 */
public final class UnlistingAuthorizer extends StandardAuthorizer {
    private volatile Path file;

    @Override
    public void configure(Map<String, ?> configs) {
        super.configure(configs);
        file = Path.of((String) configs.get("unlisting.file"));
    }

    @Override
    public Iterable<AclBinding> acls(AclBindingFilter filter) {
        if (!Files.exists(file)) {
            return super.acls(filter);
        }
        try {
            Files.write(file, new byte[1], StandardOpenOption.APPEND);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        throw new UnsupportedOperationException("an implementation is missing");
    }
}
