# Enqueues a job of Sidekiq for each line of the input. The argument is the number of threads.
require_relative "../../redis/applications/files/sidekiq/jobs"

threads = Integer(ARGV.fetch(0))
Sidekiq.redis = {size: threads}
Thread.abort_on_exception = true

names = Queue.new
threads.times { Thread.new { loop { Plain.perform_async(names.pop) } } }
$stdin.each_line(chomp: true) { |name| names << name }
