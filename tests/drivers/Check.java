import java.sql.DriverManager;

/** Runs a prepared statement at the JDBC URL in the first argument, more often than the driver's threshold. */
class Check {
    public static void main(String[] arguments) throws Exception {
        try (var connection = DriverManager.getConnection(arguments[0]);
                var statement = connection.prepareStatement("SELECT count(*) FROM secrets WHERE n > ?")) {
            for (int n = 0; n < 10; n++) {
                statement.setInt(1, n);
                statement.executeQuery().close();
            }
        }
    }
}
