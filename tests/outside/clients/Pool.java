import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;

/** Requests a page five times a second through the pool of Java's client, and prints each result. */
public class Pool {
    public static void main(String[] words) throws InterruptedException {
        HttpClient client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
        HttpRequest request =
                HttpRequest.newBuilder(URI.create(words[0])).timeout(Duration.ofSeconds(5)).build();
        while (true) {
            try {
                System.out.println(client.send(request, HttpResponse.BodyHandlers.ofString()).body());
            } catch (java.io.IOException failure) {
                System.out.println(failure);
            }
            Thread.sleep(200);
        }
    }
}
