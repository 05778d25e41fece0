# The jobs. Each writes its name to the file `done`, so the test needs no Redis to see what has run.
require "sidekiq"

Redis.silence_deprecations = true # Debian's client is newer than its Sidekiq

def note(file, name)
  File.write(file, "#{name}\n", mode: "a")
end

class Plain
  include Sidekiq::Worker

  def perform(name)
    note("done", name)
  end
end

class Scheduled
  include Sidekiq::Worker

  def perform(name, due)
    raise "#{name} has run too early" if Time.now.to_f < due
    note("done", name)
  end
end

class Retried
  include Sidekiq::Worker
  sidekiq_retry_in { 1 }

  FirstAttempt = Class.new(StandardError)

  def perform(name)
    unless File.readlines("failed", chomp: true).include?(name)
      note("failed", name)
      raise FirstAttempt
    end
    note("done", name)
  end
end

Sidekiq.configure_server do |config|
  # The log has all errors but those that are meant to happen
  config.error_handlers.clear
  config.error_handlers << proc do |error|
    Sidekiq.logger.error(error.full_message) unless error.is_a?(Retried::FirstAttempt)
  end
end
