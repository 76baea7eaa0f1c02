import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.log.remote.storage.LogSegmentData;
import org.apache.kafka.server.log.remote.storage.RemoteLogSegmentMetadata;
import org.apache.kafka.server.log.remote.storage.RemoteResourceNotFoundException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageException;
import org.apache.kafka.server.log.remote.storage.RemoteStorageManager;

/**
 * A remote store for Kafka's tiered storage, which keeps each segment in a subfolder of {@code rsm.config.folder}.
 *
 * <p>A test controls the reads of records with the file {@code reads} in that folder. It holds their delay in milliseconds, or
 * the word {@code fail}. Each failed read creates the file {@code failed}.
 */
public final class FolderStorage implements RemoteStorageManager {
    private Path folder;

    @Override
    public void configure(Map<String, ?> configs) {
        folder = Path.of((String) configs.get("folder"));
    }

    @Override
    public Optional<RemoteLogSegmentMetadata.CustomMetadata> copyLogSegmentData(RemoteLogSegmentMetadata segment, LogSegmentData data)
            throws RemoteStorageException {
        try {
            Path to = Files.createDirectories(folderOf(segment));
            Files.copy(data.logSegment(), to.resolve("LOG"));
            Files.copy(data.offsetIndex(), to.resolve(IndexType.OFFSET.name()));
            Files.copy(data.timeIndex(), to.resolve(IndexType.TIMESTAMP.name()));
            Files.copy(data.producerSnapshotIndex(), to.resolve(IndexType.PRODUCER_SNAPSHOT.name()));
            Files.write(to.resolve(IndexType.LEADER_EPOCH.name()), Utils.toArray(data.leaderEpochIndex()));
            if (data.transactionIndex().isPresent()) {
                Files.copy(data.transactionIndex().get(), to.resolve(IndexType.TRANSACTION.name()));
            }
            return Optional.empty();
        } catch (IOException error) {
            throw new RemoteStorageException(error);
        }
    }

    @Override
    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start) throws RemoteStorageException {
        return fetchLogSegment(segment, start, segment.segmentSizeInBytes() - 1);
    }

    @Override
    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start, int last) throws RemoteStorageException {
        try {
            String reads = Files.readString(folder.resolve("reads"));
            if (reads.equals("fail")) {
                Files.writeString(folder.resolve("failed"), "");
                throw new IOException("the test has broken the remote store");
            }
            Thread.sleep(Long.parseLong(reads));
            return new ByteArrayInputStream(Files.readAllBytes(folderOf(segment).resolve("LOG")), start, last + 1 - start);
        } catch (IOException | InterruptedException error) {
            throw new RemoteStorageException(error);
        }
    }

    @Override
    public InputStream fetchIndex(RemoteLogSegmentMetadata segment, IndexType type) throws RemoteStorageException {
        try {
            return Files.newInputStream(folderOf(segment).resolve(type.name()));
        } catch (NoSuchFileException error) {
            throw new RemoteResourceNotFoundException(error);
        } catch (IOException error) {
            throw new RemoteStorageException(error);
        }
    }

    @Override
    public void deleteLogSegmentData(RemoteLogSegmentMetadata segment) throws RemoteStorageException {
        try {
            Utils.delete(folderOf(segment).toFile());
        } catch (IOException error) {
            throw new RemoteStorageException(error);
        }
    }

    @Override
    public void close() {}

    private Path folderOf(RemoteLogSegmentMetadata segment) {
        return folder.resolve(segment.remoteLogSegmentId().id().toString());
    }
}
