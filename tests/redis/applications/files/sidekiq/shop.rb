# A web server that enqueues jobs. It writes the name of each to the file `enqueued` once Redis has it.
require "json"
require "sidekiq/api"
require "webrick"
require_relative "jobs"

DELAY_S = 2
FIGURES = %w[processed failed enqueued scheduled_size retry_size dead_size processes_size]

server = WEBrick::HTTPServer.new(BindAddress: "127.0.0.1", Port: ENV.fetch("PORT"), AccessLog: [])

server.mount_proc("/enqueue") do |request, _|
  JSON.parse(request.body).each do |name|
    case name
    when /^plain/
      Plain.perform_async(name)
    when /^retried/
      Retried.perform_async(name)
    when /^scheduled/
      due = Time.now.to_f + DELAY_S
      Scheduled.perform_at(due, name, due)
    end
    note("enqueued", name)
  end
end

server.mount_proc("/statistics") do |_, response|
  statistics = Sidekiq::Stats.new
  response.content_type = "application/json"
  response.body = JSON.generate(FIGURES.to_h { |name| [name, statistics.public_send(name)] })
end

server.start
