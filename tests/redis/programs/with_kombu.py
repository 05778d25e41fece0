"""kombu: a simple queue with several consumers, requeueing, and exchanges."""

from given import PATIENCE_S, URLS, at_each_node
from kombu import Connection, Exchange, Queue


def consume(url):
    with Connection(url) as connection, connection.SimpleQueue("numbers") as queue:
        queue.consumer.qos(prefetch_count=1)
        found = []
        while (message := queue.get(timeout=PATIENCE_S)).payload != "end":
            found.append(message.payload)
            message.ack()
        message.ack()
        queue.consumer.cancel()
        return found


def main():
    with Connection(URLS[0]) as sending, Connection(URLS[1]) as receiving:
        numbers = sending.SimpleQueue("numbers")
        for each in (*range(100), *["end"] * len(URLS)):
            numbers.put({"n": each} if each != "end" else each)
        found = [each["n"] for part in at_each_node(consume) for each in part]
        assert sorted(found) == [*range(100)]

        media = Exchange("media", "topic")
        videos = Queue("videos", media, routing_key="video.*", expires=600)
        producer = sending.Producer(exchange=media)
        for key in ("image.small", "video.large"):
            producer.publish({"key": key}, routing_key=key, declare=[videos])
        with receiving.SimpleQueue(videos) as queue:
            queue.get(timeout=PATIENCE_S).requeue()
            again = queue.get(timeout=PATIENCE_S)
            again.ack()
            assert again.payload == {"key": "video.large"}
