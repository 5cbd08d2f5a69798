import com.zaxxer.hikari.HikariDataSource;
import java.sql.SQLException;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/** The load of tests/bench/failed_requests.py, through pgjdbc and HikariCP. */
class Load {
    static void request(HikariDataSource pool, long number) {
        long began = System.currentTimeMillis();
        String error = "";
        try (var connection = pool.getConnection();
                var statement = connection.prepareStatement("INSERT INTO orders VALUES (?)")) {
            statement.setLong(1, number);
            statement.execute();
        } catch (SQLException failure) {
            error = failure.toString().replace('\n', ' ');
        }
        System.out.println(number + " " + began + " " + System.currentTimeMillis() + " " + error);
    }

    public static void main(String[] arguments) throws Exception {
        var pool = new HikariDataSource();
        pool.setJdbcUrl(arguments[0]);
        pool.setMaximumPoolSize(Integer.parseInt(arguments[1]));
        pool.getConnection().close();
        while (pool.getHikariPoolMXBean().getIdleConnections() < pool.getMaximumPoolSize()) {
            Thread.sleep(20);
        }
        var numbers = new AtomicLong(Long.parseLong(arguments[3]));
        var workers = Executors.newCachedThreadPool();
        var timer = Executors.newSingleThreadScheduledExecutor();
        Runnable begin = () -> workers.execute(() -> request(pool, numbers.getAndIncrement()));
        timer.scheduleAtFixedRate(begin, 0, Long.parseLong(arguments[2]), TimeUnit.MILLISECONDS);
        System.in.read();
        timer.shutdown();
        timer.awaitTermination(1, TimeUnit.HOURS);
        workers.shutdown();
        workers.awaitTermination(1, TimeUnit.HOURS);
    }
}
