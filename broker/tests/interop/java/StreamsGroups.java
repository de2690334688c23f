import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.*;

/**
 * The word count of ExactlyOnce in a streams group (KIP-1071), and kafka-streams-groups.
 *
 *   java -cp CLASSES:'JARS/*' StreamsGroups HOST:PORT
 *
 * One instance runs in this process. The other is a child process, which gets the application id and the state
 * directory as further arguments.
 */
public class StreamsGroups extends Checks {
    static String address, id;
    static Path directory;
    static Admin admin;
    static KafkaStreams local;
    static Process child;

    public static void main(String[] args) throws Exception {
        boolean isChild = args.length > 1;
        address = GroupTools.address = args[0];
        id = isChild ? args[1] : "streams-group-" + ProcessHandle.current().pid() + "-" + System.currentTimeMillis() % 100000;
        directory = isChild ? Path.of(args[2]) : Files.createTempDirectory("streams-groups");
        ExactlyOnce.input = id + "-lines";
        if (isChild) {
            instance("child");
            // The pipe closes when the parent ends.
            System.in.read();
            System.exit(1);
        }
        client = "streams-groups";
        admin = Admin.create(Map.of("bootstrap.servers", address));
        check("two instances share active and standby tasks", StreamsGroups::shared);
        check("interactive queries find each key's instances", StreamsGroups::queried);
        check("words are counted once while an instance is killed", StreamsGroups::killed);
        check("kafka-streams-groups lists and describes", StreamsGroups::described);
        check("kafka-streams-groups resets offsets and deletes", StreamsGroups::deleted);
        try (var files = Files.walk(directory)) { files.sorted(Comparator.reverseOrder()).forEach(file -> file.toFile().delete()); }
        end();
    }

    /** The endpoint is only advertised: nothing listens on it or connects to it. */
    static KafkaStreams instance(String name) {
        var settings = ExactlyOnce.settings(address, directory.resolve(name), id, "streams");
        settings.put("application.server", name + ":1");
        return ExactlyOnce.start(settings);
    }

    /** The group's state, and its numbers of members, active tasks and standby tasks. */
    static String summary() throws Exception {
        var group = admin.describeStreamsGroups(List.of(id)).all().get().get(id);
        var active = group.members().stream().flatMap(member -> member.assignment().activeTasks().stream()).flatMap(tasks -> tasks.partitions().stream());
        var standby = group.members().stream().flatMap(member -> member.assignment().standbyTasks().stream()).flatMap(tasks -> tasks.partitions().stream());
        return group.groupState() + " " + group.members().size() + " " + active.count() + " " + standby.count();
    }

    static List<String> tool(String... args) throws Exception { return GroupTools.tool("streams.StreamsGroupCommand", args); }

    static void shared() throws Exception {
        admin.createTopics(Stream.of(ExactlyOnce.input, ExactlyOnce.output(id)).map(name -> new NewTopic(name, ExactlyOnce.PARTITIONS, (short) 1)).toList()).all().get();
        var standbys = new AlterConfigOp(new ConfigEntry("streams.num.standby.replicas", "1"), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, id), List.of(standbys))).all().get();
        local = instance("local");
        child = new ProcessBuilder("java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Djava.io.tmpdir=" + directory, "-cp", System.getProperty("java.class.path"), "StreamsGroups", address, id, directory.toString())
            .redirectError(ProcessBuilder.Redirect.INHERIT).start();
        eventually(local::state, KafkaStreams.State.RUNNING, "state of the instance");
        eventually(StreamsGroups::summary, "Stable 4 6 3", "the group");
        var changelog = new ConfigResource(ConfigResource.Type.TOPIC, id + "-counted-changelog");
        same(admin.describeConfigs(List.of(changelog)).all().get().get(changelog).get("cleanup.policy").value(), "compact", "policy of the changelog");
    }

    static void queried() throws Exception {
        for (String word : ExactlyOnce.WORDS) {
            eventually(() -> {
                var found = local.queryMetadataForKey("counted", word, new StringSerializer());
                return found == null ? null : Stream.concat(Stream.of(found.activeHost()), found.standbyHosts().stream()).map(host -> host.host()).sorted().toList();
            }, List.of("child", "local"), "instances that have " + word);
        }
    }

    static void killed() throws Exception {
        var over = directory.resolve("over");
        var feeding = Executors.newSingleThreadExecutor().submit(() -> { ExactlyOnce.feed(address, over); return null; });
        try {
            eventually(() -> admin.listConsumerGroupOffsets(id).partitionsToOffsetAndMetadata().get().size(), 6, "tasks that have committed");
            child.destroyForcibly().waitFor();
            Thread.sleep(500);
        } finally {
            Files.createFile(over);
        }
        feeding.get();
        ExactlyOnce.check(ExactlyOnce.read(address, id));
        eventually(StreamsGroups::summary, "Stable 2 6 0", "the group");
    }

    static void described() throws Exception {
        GroupTools.holds(tool("--list", "--state"), id + " Stable");
        GroupTools.matches(tool("--describe", "--group", id, "--state"), id + " .* Stable 2");
        GroupTools.matches(tool("--describe", "--group", id, "--members"), id + " .*StreamThread.* ACTIVE: .*");
        GroupTools.holds(tool("--describe", "--group", id, "--offsets"), id + " " + ExactlyOnce.input + " 2 0");
    }

    static void deleted() throws Exception {
        same(local.close(CloseOptions.timeout(Duration.ofSeconds(60)).withGroupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP)), true, "stopped in time");
        eventually(StreamsGroups::summary, "Empty 0 0 0", "the group");
        tool("--reset-offsets", "--group", id, "--input-topic", ExactlyOnce.input, "--to-offset", "1", "--execute");
        same(inputOffsets(), List.of(1L, 1L, 1L), "offsets after the reset");
        tool("--delete-offsets", "--group", id, "--input-topic", ExactlyOnce.input);
        same(inputOffsets(), List.of(), "offsets after their deletion");
        tool("--delete", "--group", id, "--delete-all-internal-topics");
        same(tool("--list").contains(id), false, "listed");
        eventually(() -> admin.listTopics().names().get().stream().filter(name -> name.startsWith(id)).sorted().toList(), List.of(ExactlyOnce.output(id), ExactlyOnce.input), "topics");
    }

    static List<Long> inputOffsets() throws Exception {
        var offsets = admin.listConsumerGroupOffsets(id).partitionsToOffsetAndMetadata().get().entrySet().stream();
        return offsets.filter(entry -> entry.getKey().topic().equals(ExactlyOnce.input)).map(entry -> entry.getValue().offset()).toList();
    }
}
